<?php
// Sends each enquiry in four ways, as contact forms do, and prints the name and the From address of each message.
// The arguments are the site's domain and the recipients. PHPMailer's source comes before this.
namespace Forms;

$enquiries = [
    'en' => ['Dr. Ann Lee', 'ROOM FOR $80?', 'Do you have a room for two nights?'],
    'fr' => ['Hélène', 'Demande de réservation', 'Avez-vous une chambre pour l’été ?'],
    'de' => ['Müller, Jürgen', 'Rückfrage zur Größe', 'Wie groß sind die Zimmer? Schöne Grüße'],
    'es' => ['Íñigo Muñoz', '¿Tienen habitación?', 'Llegamos mañana con un niño pequeño.'],
    'pl' => ['Łukasz Żak', 'Prośba o ofertę', 'Dzień dobry, proszę o pokój z łazienką.'],
    'tr' => ['Çağla Işık', 'İki kişilik oda', 'Günaydın, ağustos için boş odanız var mı?'],
    'vi' => ['Nguyễn Thị Hà', 'Đặt phòng', 'Tôi muốn đặt một phòng cho hai người.'],
    'ru' => ['Ольга Иванова', 'ЗАЯВКА С САЙТА', 'Здравствуйте! Есть ли в номере WiFi-роутер?'],
    'uk' => ['Ївга Коваль', 'Бронювання кімнати', 'Добрий день! Чи є вільна кімната?'],
    'zh' => ['王小明', '预订房间', '你好，请问下周还有双人房吗？'],
];
$recipients = array_slice($argv, 2);
$n = 0;
foreach ($enquiries as $language => [$name, $subject, $text]) {
    foreach (['mail', 'phpmailer'] as $program) {
        foreach (['plain', 'html'] as $type) {
            $id = "$language-$program-$type";
            $body = $type == 'html' ? "<p>$text</p>" : $text;
            // A form takes the site's address, or puts the visitor's in the header, or in the envelope too.
            $style = $n++ % 3;
            $visitor = 'visitor@freemail.example';
            $from = $style == 0 ? "www@$argv[1]" : $visitor;
            if ($program == 'mail') {
                $headers = "From: $name <$from>\r\nReply-To: $visitor\r\nX-Form: $id";
                $headers .= $type == 'html' ? "\r\nContent-Type: text/html; charset=utf-8" : '';
                mail(implode(', ', $recipients), $subject, $body, $headers, $style == 2 ? "-f$from" : '') || exit(1);
            } else {
                $m = new \PHPMailer\PHPMailer\PHPMailer();
                [$m->CharSet, $m->Subject, $m->Body] = ['UTF-8', $subject, $body];
                $m->setFrom($from, $name, $style != 1);
                $m->addReplyTo($visitor, $name);
                $m->addCustomHeader('X-Form', $id);
                $m->isHTML($type == 'html');
                array_map([$m, 'addAddress'], $recipients);
                $m->send() || exit(1);
            }
            echo "$id $from\n";
        }
    }
}
mail(implode(', ', $recipients), 'Offer', 'Buy now', "From: www@$argv[1]\r\nX-Form: spam\r\nX-Unwanted: true") || exit(1);
